"""The console's first page: the state of the installation, the to-do list and the lists of records."""
