//! `sekali init --app`: the destination, the first handlers and the steps for one framework.
//!
//! The handlers' files are in `app/`. In them, `SOURCE`, `EACH` and `LATEST` stand for the source and for event types.

use clap::ValueEnum;
use sekali_ops::tokens::new_secret;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Framework {
    Django,
    /// With SQLAlchemy
    Fastapi,
    /// With pg
    Express,
    /// With Prisma
    Nextjs,
    Laravel,
    /// With PDO
    Php,
}

struct Starter {
    handlers: &'static str,
    /// Where the framework's development server answers.
    url: &'static str,
    install: &'static str,
    /// The steps after the library is installed, one on each line.
    steps: &'static str,
}

const PIP: &str = "pip install SEKALI/libraries/python";
const NPM: &str = "npm install \"$(SEKALI/packaging/build --out packages app-node)\"";
const COMPOSER: &str = "SEKALI/packaging/build --out packages app-php && composer config repositories.sekali artifact packages && composer require sekali/app";

impl Framework {
    fn starter(self) -> Starter {
        match self {
            Self::Django => Starter {
                handlers: include_str!("app/django.py"),
                url: "http://127.0.0.1:8000/sekali",
                install: PIP,
                steps: "# save the handlers as webhooks.py, beside manage.py\n\
                    # settings.py: add \"sekali_app.django\" to INSTALLED_APPS\n\
                    # urls.py: from webhooks import webhooks, and add path(\"sekali\", webhooks.view)\n\
                    python manage.py migrate",
            },
            Self::Fastapi => Starter {
                handlers: include_str!("app/fastapi.py"),
                url: "http://127.0.0.1:8000/sekali",
                install: PIP,
                steps: "# save the handlers as webhooks.py, and give them your application's sessionmaker\n\
                    # main.py: from webhooks import webhooks, and app.add_route(\"/sekali\", webhooks.asgi, methods=[\"POST\"])\n\
                    sekali-app migrate webhooks:webhooks     # with Alembic: sekali_app.sqlalchemy.add_tables(metadata)",
            },
            Self::Express => Starter {
                handlers: include_str!("app/express.mjs"),
                url: "http://127.0.0.1:3000/sekali",
                install: NPM,
                steps: "# save the handlers as webhooks.mjs, and give them your application's pool\n\
                    # your server: import { webhooks } from \"./webhooks.mjs\", and app.post(\"/sekali\", webhooks.express)\n\
                    npx sekali-app migrate webhooks.mjs",
            },
            Self::Nextjs => Starter {
                handlers: include_str!("app/nextjs.ts"),
                url: "http://127.0.0.1:3000/api/sekali",
                install: NPM,
                steps: "# save the handlers as app/api/sekali/route.ts, and exempt that path from any login middleware\n\
                    npx sekali-app schema postgresql --prisma >> prisma/schema.prisma     # or mysql, or sqlite\n\
                    npx prisma migrate dev --name sekali && npx prisma generate",
            },
            Self::Laravel => Starter {
                handlers: include_str!("app/laravel.php"),
                url: "http://127.0.0.1:8000/sekali",
                install: COMPOSER,
                steps: "# save the handlers as routes/sekali.php, and put SEKALI_APP_SECRET into .env too\n\
                    php artisan migrate",
            },
            Self::Php => Starter {
                handlers: include_str!("app/php.php"),
                url: "http://127.0.0.1:8000/sekali.php",
                install: COMPOSER,
                steps: "# save the handlers as sekali.php, beside vendor/, and give them your application's PDO\n\
                    vendor/bin/sekali-app migrate sekali.php",
            },
        }
    }

    /// Returns the end of the config file, which follows its source.
    pub(super) fn config(self) -> String {
        format!(
            "\n# Every event goes to your handlers, which choose their types. `when = [\"…\"]` would send only some.\n\
             [[source.effect]]\nkind = \"message\"\nto = \"app\"\n\n\
             [[destination]]\nid = \"app\"     # never change it: the application's receipts depend on it\nkind = \"app\"\n\
             url = \"{}\"\nsecret = \"env:SEKALI_APP_SECRET\"\n",
            self.starter().url
        )
    }

    pub(super) fn handlers(self, source: &str) -> String {
        let (each, latest) = match source {
            "stripe" => ("checkout.session.completed", "customer.subscription.*"),
            _ => ("*", "a-type-of-your-choice.*"),
        };
        self.starter()
            .handlers
            .replace("EACH", each)
            .replace("LATEST", latest)
            .replace("SOURCE", source)
    }

    /// Lists what to do in the application, with a new secret.
    pub(super) fn steps(self) -> anyhow::Result<String> {
        let Starter { install, steps, .. } = self.starter();
        let lines = format!(
            "export SEKALI_APP_SECRET={}     # for Sekali and for your application\n{install}     # SEKALI is your clone of Sekali\n{steps}\n# start your application, at the url in the config file\nsekali destinations test app     # is the url right, and the secret?",
            // The prefix marks the console's tokens.
            new_secret()?.trim_start_matches("sek_")
        );
        Ok(lines.lines().map(|line| format!("  {line}\n")).collect())
    }
}
