// Package releasetests compares the results of a release's own tests on the old and the new version.
// dona run and dona compare gather them with [Collect], the host checks them with [Validate], and the
// plugin dona-tests and dona compare decide with [Evaluate].
package releasetests

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// CheckName is the name of the check that a rollout gets if its canary has tests.
	CheckName = "tests"
	// Provider is the built-in analysis plugin of that check.
	Provider = "dona-tests"
)

// Limits of results. Longer names and messages are shortened, and more tests are a problem of the run.
const (
	MaxRuns            = 4
	MaxTests           = 10_000
	MaxResultsBytes    = 1 << 20
	MaxSuiteBytes      = 100
	MaxNameBytes       = 150
	MaxMessageBytes    = 2048
	MaxSkipReasonBytes = 200
)

// Limits of the JUnit reports that an instance reads.
const (
	MaxReportBytes = 32 << 20 // of one run together
	MaxNesting     = 100
	MaxAttributes  = 100 // of one element
)

// Limits of time.
const (
	// RunTimeout limits one execution of the test command.
	RunTimeout = 10 * time.Minute
	// MaxLease limits a lease, however often it is renewed.
	MaxLease = MaxRuns*RunTimeout + 2*time.Minute
	// MaxAttempts is how many leases one rollout grants.
	MaxAttempts = 3

	// ClaimEvery is how often an endpoint asks for the lease while its rollout is pending.
	ClaimEvery = time.Second
	// RenewEvery is how often the holder renews a lease.
	RenewEvery = 5 * time.Second
	// StopAfter is how long the holder may continue without a renewal. The rest of LeaseTTL is for
	// stopping the command, so that two endpoints never run it concurrently.
	StopAfter = 20 * time.Second
	// LeaseTTL is how long after the last renewal another endpoint may take over.
	LeaseTTL = 30 * time.Second
)

// IsCheck reports whether a query is the check of a release's own tests.
func IsCheck(q *donav1.AnalysisQuery) bool { return q.GetProvider() == Provider }

// Validate returns an error unless results have the form and the limits that Collect gives them.
func Validate(results *donav1.TestResults) error {
	runs, tests := len(results.GetRuns()), len(results.GetTests())
	switch size := proto.Size(results); {
	case runs == 0 || runs > MaxRuns:
		return fmt.Errorf("must have between 1 and %d runs, got %d", MaxRuns, runs)
	case tests > MaxTests:
		return fmt.Errorf("must have at most %d tests, got %d", MaxTests, tests)
	case size > MaxResultsBytes:
		return fmt.Errorf("must be at most %d bytes, got %d", MaxResultsBytes, size)
	case results.Message != cleanMessage(results.Message):
		return fmt.Errorf("message must be printable text of at most %d bytes", MaxMessageBytes)
	case !isName(results.MessageTest, MaxSuiteBytes+len(Separator)+MaxNameBytes):
		return errors.New("message_test must be the name of a test")
	case !isName(results.SkipReason, MaxSkipReasonBytes):
		return fmt.Errorf("skip_reason must be one printable line of at most %d bytes", MaxSkipReasonBytes)
	}
	seen := make(map[string]bool, tests)
	for i, test := range results.Tests {
		switch name := Name(test); {
		case !isName(test.GetSuite(), MaxSuiteBytes):
			return fmt.Errorf("tests[%d].suite must be one printable line of at most %d bytes", i, MaxSuiteBytes)
		case test.GetName() == "" || !isName(test.GetName(), MaxNameBytes):
			return fmt.Errorf("tests[%d].name must be one printable line of 1 to %d bytes", i, MaxNameBytes)
		case len(test.Outcomes) != runs:
			return fmt.Errorf("tests[%d] must have one outcome for each of the %d runs, got %d", i, runs, len(test.Outcomes))
		case seen[name]:
			return fmt.Errorf("tests[%d] repeats the name %q", i, name)
		default:
			seen[name] = true
		}
	}
	return nil
}
