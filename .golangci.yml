version: "2"
run:
  build-tags: [compat, faults]
linters:
  default: none
  enable:
    - bodyclose
    - errorlint
    - govet
    - misspell
    - nilerr
    - staticcheck
    - unused
    - ineffassign
  settings:
    errcheck: # make lint runs it separately, on new lines only
      exclude-functions: [fmt.Fprint, fmt.Fprintf, fmt.Fprintln]
    staticcheck:
      checks:
        - all
        - -ST1000 # package comments are held by the rules test, with its own wording
        - -ST1003 # generated names such as Id are used as they come
        - -QF1001 # De Morgan's form is a matter of what reads better
        - -QF1008 # naming the embedded field says whose method is called
  exclusions:
    generated: strict
    paths:
      - proto
    rules:
      - linters: [errcheck]
        text: Close. is not checked
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
