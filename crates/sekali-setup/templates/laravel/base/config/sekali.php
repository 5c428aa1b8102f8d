<?php

declare(strict_types=1);

// A setting that is missing here keeps the package's default.
return [];
