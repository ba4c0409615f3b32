package childproc

// MaxPipeCapacity is the size to which Linux lets any user enlarge a pipe's buffer, by default.
const MaxPipeCapacity = 1 << 20
