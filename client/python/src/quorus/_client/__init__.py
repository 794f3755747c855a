"""Calls to the API, with failover between nodes.

``asynchronous`` has the logic of the client, and ``blocking`` runs it on the event loop of ``background``.
``transport`` chooses nodes and repeats calls, by the rules of ``retry``.
"""
