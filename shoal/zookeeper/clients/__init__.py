"""The port for clients.

`connection` has one client's requests and answers, and `sessions` keeps all of them. Operators ask
by the four-letter commands of `words` or the `pages` of the admin server, which show the same
`figures`; `traffic` counts what passes.
"""
