"""The planted bugs, each named by the kind of fault that shows it."""

from enum import StrEnum


class Bug(StrEnum):
    # The Service is created only in the pass that creates the Deployment.
    KILL = "kill"
    # Any error in reading the Secret counts as its absence, so the key is generated again.
    READ = "read"
    # A conflict on the status is dropped, although only a new generation leads to another pass.
    CONFLICT = "conflict"
    # No status from 400 to 499 is retried, but 429 asks for just that.
    THROTTLE = "throttle"
    # A watch whose connection breaks is logged, and never started again.
    CUT = "cut"
    # After status 410, the watch is resumed from the same resource version.
    GONE = "gone"
