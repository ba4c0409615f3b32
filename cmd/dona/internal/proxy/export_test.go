package proxy

import "time"

// ExtendHeaderTimeout lets silent connections outlast any stall of the machine.
func ExtendHeaderTimeout() { headerTimeout = time.Hour }
