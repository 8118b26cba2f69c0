// Announces new alerts. Pages work without it.
