"""The client port.

`connection` handles one client's requests, with its `authentication` and the `audit` log, and
`sessions` tracks all clients. The four-letter commands (`words`) and the admin server (`pages`)
report the same metrics (`figures`); `traffic` counts packets and latencies.
"""
