"""Tag expressions: Go's regular expressions, evaluated at a bounded cost."""
