// Package identity is the SPIFFE CA of a trust domain. It issues X.509-SVIDs in exchange for
// tokens, and renews them. host/api serves it, admission identifies callers by [ID], and
// hostidentity runs [Issuer.Run] to pick up the changes of other hosts.
//
// [ParseCSR] and [CA.Sign] do not use the store. The [Issuer] records tokens, CA state and an
// audit entry for each SVID in transactions, so hosts that share a store agree on them. CA
// private keys are stored only in files in the host's data directory.
package identity
