"""Small, correct sample programs in the style of user applications.

`cases.py` lists each program's guarantee and a typical bug to plant.
"""
