"""`shoal consul template`: files made from services and keys, and updated when these change.

| module | what |
|---|---|
| rendering | fills a template with the data found so far, and lists the missing data; pure |
| lookups | the data that templates can use, and the requests for it |
| running | waits for changes, writes files and runs commands |

The language of templates is Jinja2's.
"""
