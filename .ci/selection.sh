# Sourced by .ci/run. Selects the suites of .ci/suites, and records those that pass.
#
# A suite's record is a file with the hash of its content. The file's modification time is
# when the suite passed. Every checkout of this user shares the records.

records=$cache/passed
suites=()
declare -A target content reason # by suite; a suite without a reason is left out

# owners prints a suite before each line, which ends with a path.
owners() { awk -f .ci/suites.awk .ci/suites -; }

# working_tree prints the mode, hash and name of every file that git does not ignore,
# committed or not. It changes neither the index nor the repository.
working_tree() {
  local index=$1/index
  git ls-files -z --cached --others --exclude-standard |
    GIT_INDEX_FILE=$index git update-index -z --add --remove --replace --info-only --stdin &&
    GIT_INDEX_FILE=$index git -c core.quotePath=false ls-files --stage
}

read_suites() {
  local name make_target scratch files toolchain
  scratch=$(mktemp -d) || return
  files=$(working_tree "$scratch" | owners) || return
  rm -r "$scratch"
  toolchain=$("${GO:-go}" version) || return
  while read -r name make_target _; do
    suites+=("$name")
    target[$name]=$make_target
    content[$name]=$({
      echo "$toolchain $make_target"
      awk -v suite="$name" '$1 == suite' <<<"$files"
    } | git hash-object --stdin) || return
  done < <(grep '^[a-z]' .ci/suites)
}

# select_suites ALL sets the reason of each suite that must run.
select_suites() {
  local name oldest=
  for name in "${suites[@]}"; do
    if [ "$name" = releases ]; then
      reason[$name]='always runs'
    elif [ -n "$1" ]; then
      reason[$name]='--all'
    elif [ ! -f "$records/$name" ]; then
      reason[$name]='never ran, or did not pass the last time'
    elif [ "$(<"$records/$name")" != "${content[$name]}" ]; then
      reason[$name]='changed'
    elif [[ -z $oldest || $records/$name -ot $records/$oldest ]]; then
      oldest=$name
    fi
  done
  if [ -n "$oldest" ]; then reason[$oldest]='waited longest'; fi
}

is_selected() { [ -n "${reason[$1]:-}" ]; }
forget_pass() { rm -f "$records/$1"; }
record_pass() { mkdir -p "$records" && echo "${content[$1]}" >"$records/$1"; }

print_selection() {
  local name
  for name in "${suites[@]}"; do
    if is_selected "$name"; then printf 'selected  %-11s %s\n' "$name" "${reason[$name]}"; fi
  done
  print_left_out
}

print_left_out() {
  local name
  for name in "${suites[@]}"; do
    is_selected "$name" || printf 'left out  %-11s unchanged since it passed on %s\n' "$name" "$(date -r "$records/$name" '+%F %R')"
  done
}
