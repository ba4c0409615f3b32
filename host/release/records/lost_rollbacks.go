package records

// LostRollbacks is the index of the services whose quarantines a host has restored from its copy of the
// rules, until their rollouts have been brought into line.
const LostRollbacks = "rollout/lost"
