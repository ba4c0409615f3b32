// Package svid has what hosts and clients must agree on about the X.509-SVIDs that hosts issue.
package svid
