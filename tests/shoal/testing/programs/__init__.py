"""Small programs as users write them; all are right.

`cases.py` has what each promises, and a mistake that people make in such programs.
"""
