"""What can go wrong while local services are set up, started or stopped."""

# What a new database and a new broker take, and the reserve below which RabbitMQ takes no message.
DISK_IS_FULL = "the disk of .local/ is full: make 300 MiB free, then run the same again"


class LocalServiceError(Exception):
    """A local service can't run here; the sentence says what to do about it."""
