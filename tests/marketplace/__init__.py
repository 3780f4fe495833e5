"""A simulated marketplace that checks who ends with the money; see docs/internals/simulation.md."""
