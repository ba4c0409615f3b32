package buildinfo

// This file holds the version of this source tree. The plugin SDK reports it to
// the host, Version derives development versions from it, and make dist reads it.

// Source is the next release followed by -dev. Only a release commit omits the suffix.
const Source = "0.11.0-dev"
