# Groups the skipped tests in "go test -json" output by reason.
# Exits with 1 if a tool was missing and CI is set.

function field(name) {
  if (!match($0, "\"" name "\":\"([^\"\\\\]|\\\\.)*\"")) return ""
  return substr($0, RSTART + length(name) + 4, RLENGTH - length(name) - 5)
}

function record(reason) {
  if (!count[reason]++) reasons[++total] = reason
}

{ test = field("Package") " " field("Test") }

# The last line that a test logs before it is skipped gives the reason.
/"Output":" +[^ ]+\.go:[0-9]+: / {
  line = field("Output")
  sub(/^ +[^ ]+ /, "", line)
  sub(/\\n$/, "", line)
  logged[test] = line
  # Counted here, because a test may also leave out one client and continue.
  if (line ~ /^missing tool: /) {
    record(line)
    split(line, words, " ")
    if (!seen[words[3]]++) missing = missing " " words[3]
  }
}

/"Action":"skip"/ && field("Test") != "" && logged[test] !~ /^missing tool: / {
  if (logged[test] == "long test") record("long test (run make test-long)")
  else record(logged[test] == "" ? test : logged[test])
}

END {
  if (total) print "\nSkipped tests (names are in " FILENAME "):"
  for (i = 1; i <= total; i++) printf "%5d  %s\n", count[reasons[i]], reasons[i]
  if (missing == "") exit
  print "Install the missing tools with your package manager, or on Debian and Ubuntu:"
  print "  sudo .ci/install" missing
  if (ENVIRON["CI"] != "") {
    print "FAIL: CI is set, so every tool is required."
    exit 1
  }
}
