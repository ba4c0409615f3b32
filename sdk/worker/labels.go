package worker

import "cmp"

// Label is a key and value that a proxy list gives to a proxy, such as country and de.
type Label struct{ Key, Value string }

// Whole returns the routing before a request's labels narrowed it.
func (r *Routing) Whole() *Routing { return cmp.Or(r.whole, r) }
