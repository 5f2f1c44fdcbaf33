"""The modules with which `shoal.runtime.servers.zookeeper.settings` reads a server's configuration.

`table` lists every setting, `values` reads the settings from `zoo.cfg`, `keystores` reads key
stores and trust stores, and `tls` builds TLS contexts from those stores.
"""
