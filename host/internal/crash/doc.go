// Package crash kills the process at named points, so that tests can check recovery from
// intermediate states. The host's packages call [Point], typically just before and after a
// commit. It does nothing unless built with the tag "faults".
//
// DONA_CRASH_POINT selects the point: "name" sends SIGKILL the first time it is reached,
// "name:n" the nth time, and "name:n:stop" sends SIGSTOP instead.
package crash
