"""The benchmark of races within one program, and the modules of its run.py."""
