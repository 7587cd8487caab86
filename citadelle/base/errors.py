"""Define the exceptions that are shown to the operator as a message, without a traceback."""

from citadelle.base.lock_state import LockState


class CitadelleError(Exception):
    """An operator's mistake or an environment that is not ready.

    The message is French, one or two lines, and ends with what to do next; the tasks
    print it on standard error and exit with code 2, without traceback.
    """


class BusyError(CitadelleError):
    """A lock is held; ``holder`` begins with « invoke TASK », and is empty if unknown."""

    def __init__(self, what: str, holder: str, state: LockState = LockState.BUSY) -> None:
        super().__init__(f"{what} : {holder or '?'}. Attendez sa fin.")
        self.holder = holder
        self.state = state
