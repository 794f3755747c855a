"""The worker.

``leases`` has the rules of the protocol, without I/O. ``driver`` feeds it with time, with the messages of ``link``, and
with the reports of attempts, and carries out its actions. An ``attempt`` gets a thread, a coroutine or a process from
``runners``, where its ``handler`` calls the user's function with a ``context``.

No function of the user runs on a thread that renews leases. One lock guards all state, and each thread acts for itself
under it, so that a task crosses few threads: the stream's reader, the function's, and the stream's writer.
"""
