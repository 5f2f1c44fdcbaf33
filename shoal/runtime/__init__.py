"""The optional runtime, which receives only fixes. The toolkit imports none of it."""
