"""Payment files and statements."""
