"""The state of the whole installation, for the exporter, the doctor and the console's overview."""
