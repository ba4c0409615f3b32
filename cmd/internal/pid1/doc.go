// Package pid1 lets a program be the entry point of a container without a separate init. The
// main functions of dona, dona-host, proxy-gateway and proxy-checker call it.
package pid1
