# Usage: awk -f .ci/suites.awk .ci/suites -
#
# Reads lines that end with a path, after a tab if there is more on the line. Prints each
# line once for every suite that the path belongs to, after that suite's name and a tab.
# With -v with_inputs=1, it does so also for the suites that list the path after a +.

NR == FNR {
  if (/^#/) next
  first = 1
  if (/^[^ ]/) {
    suite = $1
    first = 3
    if (suite != "*") every = every " " suite
  }
  for (i = first; i <= NF; i++) {
    if ($i !~ /^\+/) owners[$i] = owners[$i] " " suite
    else if (with_inputs) inputs[++input_count] = suite " " substr($i, 2) "/"
  }
  next
}

{
  path = $0
  sub(/.*\t/, "", path)
  for (i = 1; i <= input_count; i++) {
    split(inputs[i], input, " ")
    if (index(path "/", input[2]) == 1) print input[1] "\t" $0
  }
  while (!(path in owners) && path != ".") {
    if (!sub(/\/[^\/]*$/, "", path)) path = "."
  }
  count = split(owners[path] == " *" ? every : owners[path], names, " ")
  for (i = 1; i <= count; i++) print names[i] "\t" $0
}
