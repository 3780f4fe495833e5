"""Bank files that operators add by hand: their preview for the approver, and their way to the reader."""
