// Package pid1 lets a program be the entry point of a container without a separate init.
package pid1
