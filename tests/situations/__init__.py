"""The situations harness: verified workloads of every service, on a cluster that goes through bad situations.

`tests/README.md` describes the rows and their rules. A new service adds one module to `services/`.
"""
