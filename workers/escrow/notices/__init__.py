"""Card refunds, inquiries and disputes, as a shop reports them from its provider's webhooks."""
