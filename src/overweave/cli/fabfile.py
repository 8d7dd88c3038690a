"""Import this module in a fabfile, and `fab` has all tasks of Overweave beside those of the fabfile."""

from fabric.main import program

from .program import adopt

adopt(program)
