"""Decides what a placement means for a project's data: `memory` and `copies` say what there is, `cases` what
is asked for, `rules` what is to be done, and `plan` collects that."""
