"""The back office: what operators see and do, with a folder for each noun."""
