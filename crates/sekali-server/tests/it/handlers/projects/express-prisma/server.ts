import express from "express";
import { webhooks } from "./lib/webhooks";

express().use(express.json()).post("/sekali", webhooks.express).listen(Number(process.env.PORT), "127.0.0.1");
