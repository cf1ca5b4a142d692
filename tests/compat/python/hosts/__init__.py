"""Scenarios on several hosts, each of which has its own network, name and system directories."""
