"""Define the exceptions that are shown to the operator as a message, without a traceback."""


class CitadelleError(Exception):
    """An operator's mistake or an environment that is not ready.

    The message is French, one or two lines, and ends with what to do next; the tasks
    print it on standard error and exit with code 2, without traceback.
    """


class BusyError(CitadelleError):
    """A lock is held; ``holder`` is its record, which begins with « invoke TASK »."""

    def __init__(self, what: str, holder: str) -> None:
        super().__init__(f"{what} : {holder}. Attendez sa fin.")
        self.holder = holder
