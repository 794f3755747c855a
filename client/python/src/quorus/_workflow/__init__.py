"""Workflows built in code. They are only data: the node checks a definition, and none of this code runs in a run."""
