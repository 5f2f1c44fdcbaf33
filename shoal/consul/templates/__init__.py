"""`shoal consul template`: files rendered from services and keys, and kept up to date.

| module | responsibility |
|---|---|
| rendering | fills a template with the data found so far, and lists the missing data; pure |
| lookups | the data that templates can use, and the requests for it |
| running | waits for changes, writes files and runs commands |

Templates use Jinja2 syntax.
"""
