"""The lab's reports: one writer, one chart module, and the rows and sentences of each subject."""
