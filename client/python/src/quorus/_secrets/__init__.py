"""Finds the values of secrets, puts them into the input of an attempt, and masks them in all that leaves it."""
