"""Tests of the manual: runs the shell blocks of its pages, and compares the output that they show."""
