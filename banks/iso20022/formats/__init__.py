"""File formats: parsers, writers and the values they share. Nothing here uses the database."""
