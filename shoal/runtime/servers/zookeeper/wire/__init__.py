"""ZooKeeper's wire protocol.

`jute` encodes and decodes the basic types. `requests` decodes write requests and encodes their
responses.
"""
