import type { Request, Response } from 'express';
import type { Pool } from 'pg';

export function pipelinedPool(): Pool;
export function serve(handle: (req: Request, res: Response) => Promise<void>): void;
