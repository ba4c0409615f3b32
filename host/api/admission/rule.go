package admission

import (
	"time"
)

// Rule is a method's policy as it applies to one caller. api.Rule documents the limits.
type Rule struct {
	Allowed  bool // the caller has one of the method's roles
	AnyRole  bool // the method is open to every authenticated caller
	DevOnly  bool
	MaxBytes int
	Rate     float64
	Burst    int
	Timeout  time.Duration
	Class    Class
	Purpose  Purpose
}

// Class is a call's priority in load shedding, from lowest to highest.
type Class int

const (
	Outcomes Class = iota - 1
	Ordinary
	Control
	Vital
)

// Limits that the policy table shares with the servers.
const (
	DefaultTimeout  = 10 * time.Second
	SmallMessage    = 256 << 10
	LargestMessage  = 4 << 20
	IdentityMessage = 64 << 10
)

// Method names. Those of xDS are spelled out to avoid importing Envoy's packages.
const (
	ADSMethod   = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources"
	LRSMethod   = "/envoy.service.load_stats.v3.LoadReportingService/StreamLoadStats"
	OFREPMethod = "/ofrep/v1/evaluate/flags" // stands for both OFREP routes in metrics and rate limits
)
