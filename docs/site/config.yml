# Zensical's configuration, which build.py completes.
site_name: Shoal
site_description: A sans-I/O toolkit for distributed systems in Python
docs_dir: pages
site_dir: site
use_directory_urls: false

# An entry that ends with a slash stands for the pages of that folder that are not listed by name.
nav:
  - Overview: index.md
  - Tutorials: [tutorial/toolkit.md, tutorial/]
  - Packages:
      - memberlist/index.md
      - serfevents/index.md
      - vivaldi/index.md
      - raft/index.md
      - kvstore/index.md
  - How-to guides:
      - how-to/driver.md
      - how-to/simulators.md
      - how-to/sharding.md
      - how-to/recipes.md
      - how-to/connect.md
      - how-to/replicated-objects.md
      - how-to/membership.md
      - how-to/frameworks.md
      - how-to/testing.md
      - how-to/test-servers.md
      - how-to/
      - examples/index.md
  - Operations: [operations/deploy.md, operations/]
  - Servers: [servers/]
  - Concepts: [concepts/architecture.md, concepts/contract.md, concepts/guarantees.md, concepts/, glossary.md]
  - Reference: [reference/errors.md, reference/]
  - API: [api/]
  - Project: [project/]

theme:
  font: false
  features: [content.code.copy, navigation.footer, navigation.prune, search.highlight]

markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true, toc_depth: 3}

plugins:
  search: {}
  mkdocstrings:
    handlers:
      python:
        options:
          docstring_options: {warn_missing_types: false}
          docstring_section_style: list
          filters: ["!^_"]
          heading_level: 1
          inherited_members: true
          merge_init_into_class: true
          preload_modules: [memberlist, serfevents, vivaldi, raft, kvstore]
          line_length: 80
          members_order: source
          separate_signature: true
          show_if_no_docstring: true
          show_root_heading: true
          show_signature_annotations: true
          show_source: false
