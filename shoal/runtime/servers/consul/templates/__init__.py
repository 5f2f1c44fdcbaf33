"""`shoal consul template`: files rendered from services and keys, and kept up to date.

| module | responsibility |
|---|---|
| rendering | renders a template with the data fetched so far, and lists missing data; no I/O |
| lookups | defines the data that templates can use, and the HTTP requests that fetch the data |
| running | waits for changes, writes files and runs commands |

Templates use Jinja2 syntax.
"""
