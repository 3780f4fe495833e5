"""Card providers, their settlements, and the losses of card orders."""
