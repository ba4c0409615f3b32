// Package unit lets the OpenFeature provider pass a targeting key that is not a string to package decide.
package unit

// Unknown stands for such a key. A flag evaluation fails if it depends on the unit: treating the
// request as anonymous would let it pass a rule that excludes its key. No valid unit has a zero byte.
const Unknown = "\x00unknown"
