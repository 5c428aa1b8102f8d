export type { PendingCall } from "./calls.js";
export type { AdapterOptions, Database, Dialect } from "./database.js";
export { type Event, Reject, type Task, Wait } from "./event.js";
export { type AfterOptions, type ErrorContext, type Handler, Handlers, type LatestOptions, type Options, type Settings } from "./handlers.js";
export { RefreshError, type RefreshOptions } from "./refresh.js";
export type { Outcome } from "./run.js";
export { outside } from "./scope.js";
