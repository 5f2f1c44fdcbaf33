"""The parts of `shoal.zookeeper.settings`.

`table` lists every setting, `values` reads the settings from `zoo.cfg`, `keystores` reads key
stores and trust stores, and `tls` builds TLS contexts from those stores.
"""
