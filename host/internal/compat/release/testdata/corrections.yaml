# Expectations in the last release's tests that no longer apply. The rest of each test still
# runs. Never change an input here: if a script must be edited to work, that is a break.
#
#   - change: words from one row of the newest changes in docs/upgrading.md
#     file: the test's path in the release
#     old: text that occurs once in that file
#     new: its replacement
corrections:
