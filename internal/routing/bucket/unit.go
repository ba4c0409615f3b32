package bucket

// UnknownUnit stands for an OpenFeature targeting key that is not a string. A flag evaluation fails if
// it depends on the unit: treating the request as anonymous would let it pass a rule that excludes
// its key. No valid unit has a zero byte.
const UnknownUnit = "\x00unknown"

// RequestKey is the context key of the decide.Request that has a call's unit.
type RequestKey struct{}
