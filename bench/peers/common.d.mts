import type { Request, Response } from 'express';

export function serve(handle: (req: Request, res: Response) => Promise<void>): void;
