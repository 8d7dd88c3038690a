"""The second try of a lab's boot, which is the only thing that is retried after a timeout.

Lab hosts share one machine, which something else may keep busy. Once they run, a timeout may be a wrong
result of the product, so it fails the test.
"""

import warnings

from overweave.core.errors import DeadlineExceeded


def boot_with_second_try(boot):
    """Return the result of ``boot``. If it runs out of time, warn and call it once more."""
    try:
        return boot()
    except DeadlineExceeded as error:
        warnings.warn(f"a lab is booted a second time: {error}", stacklevel=2)
        return boot()
