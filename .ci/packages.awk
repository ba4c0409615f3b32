# Prints the import path, result and seconds of each package that finished in "go test -json"
# output. The result is pass, fail or missing-tool.

function field(name) {
  if (!match($0, "\"" name "\":\"?[^\",}]*")) return ""
  value = substr($0, RSTART + length(name) + 3, RLENGTH - length(name) - 3)
  sub(/^"/, "", value)
  return value
}

/"Output":" +[^ ]+\.go:[0-9]+: missing tool: / { missing[field("Package")] = 1 }

/"Action":"(pass|skip|fail)"/ && !/"Test":/ {
  name = field("Package")
  result = field("Action") == "fail" ? "fail" : name in missing ? "missing-tool" : "pass"
  print name "\t" result "\t" field("Elapsed") + 0
}
