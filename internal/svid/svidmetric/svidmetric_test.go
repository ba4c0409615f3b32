package svidmetric

import "github.com/dodona-project/dodona/sdk/dona/identity"

// Without this method, the gauge of an expired identity would be 0.
var _ expiring = (*identity.Rotating)(nil)
