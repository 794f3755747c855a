"""Durable functions, as docs/design/journal.md describes them.

``rules`` has the order of calls and entries, and ``matching`` finds the entry of a call by its ``marks``. Neither has
threads or I/O. A ``journal`` drives them for one attempt: in a worker, or in ``memory`` for ``play`` and ``replay``.
"""
