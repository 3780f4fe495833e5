"""What accountants and auditors read: reports, reconciliation, safeguarding and the audit."""
