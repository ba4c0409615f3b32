package protocol

// This file has the hints that a client gives a host in its TLS ClientHello, as additional
// protocol names. A host never negotiates them.

// RolloutALPN marks the connection of a client that calls a service whose canary is under analysis.
// A host admits such connections without a wait behind the others. The hint grants no rights.
const RolloutALPN = "dona-rollout"
