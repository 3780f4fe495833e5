"""Sets up a new shop in one step, from the commands of the subjects that own its tables."""
