// Package sequential is the built-in analysis plugin "sequential", a test of the canary's
// error rate that stays valid however often it is evaluated. Package builtin registers
// [Evaluate], a pure function of the host's counts and of the state that it last returned.
//
// Comparing a noisy rate with a limit at every tick rolls back many healthy canaries. Instead,
// each hypothesis is tested with an e-process: a bet whose capital is not expected to grow
// while the hypothesis is true. By Ville's inequality, the capital then ever reaches 1/alpha
// with probability at most alpha. A canary at or below the limit gets BREACH with probability
// at most alpha per rollout, and one at or above it gets PASS with probability at most beta
// per step. Until there is a verdict, the result is MISSING.
//
// Sources: J. Ville, Étude critique de la notion de collectif, 1939 (the inequality); I.
// Waudby-Smith and A. Ramdas, "Estimating means of bounded random variables by betting", JRSS
// B 86(1), 2024 (the bets); A. Ramdas, P. Grünwald, V. Vovk and G. Shafer, "Game-theoretic
// statistics and safe anytime-valid inference", Statistical Science 38(4), 2023 (e-processes).
package sequential
