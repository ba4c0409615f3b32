package proxylist

// Layout describes how the list was read.
func (r *Reader) Layout() string { return "" }
