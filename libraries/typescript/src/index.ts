export type { Database, Dialect } from "./database.js";
export { type Event, Reject, Wait } from "./event.js";
export { type Handler, Handlers, type LatestOptions, type Options, type Settings } from "./handlers.js";
export type { Outcome } from "./run.js";
