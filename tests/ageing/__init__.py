"""Years of finished history, and what it costs; for the tests and for `bench/`."""
