"""Messages that could not be processed, and what operators do with them."""
