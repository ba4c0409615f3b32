// Package protocol has the small agreements between programs that no .proto file states. Larger ones
// have a subfolder.
package protocol
