//! `sekali init --app`: the destination, the first handlers and the steps for one framework.
//!
//! The handlers' files are in `app/`. In them, `SOURCE`, `EACH` and `LATEST` stand for the source and for event types.

use anyhow::Context as _;
use clap::ValueEnum;
use sekali_engine::sources::source::Source;
use sekali_ops::tokens::new_secret;

use super::deploy::HOST;
use super::edit::{self, UNUSUAL};
use super::quoted;
use super::repeats::Repeats;
use crate::config::{Config, DEFAULT_FILE};

/// The id of the destination that `init` writes.
pub(super) const DESTINATION: &str = "app";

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

    /// Returns the `[[destination]]` table for the framework's development server.
    pub(super) fn destination(self, in_container: bool) -> String {
        let url = self.starter().url;
        let address = if in_container {
            format!(
                "url = \"{}\"     # the machine that runs the container; or the name of another service\nallow_private = true",
                url.replace("127.0.0.1", HOST)
            )
        } else {
            format!("url = \"{url}\"")
        };
        format!(
            "\n[[destination]]\nid = \"{DESTINATION}\"     # never change it: the application's receipts depend on it\nkind = \"app\"\n\
             {address}\nsecret = \"env:SEKALI_APP_SECRET\"\n"
        )
    }

    /// Returns only the handlers, for a file that has those of another source. Their names differ from the first ones.
    pub(super) fn further_handlers(self, source: &str) -> String {
        let suffix = source.replace(['-', '.'], "_");
        let paragraphs = self.starter().handlers.split_inclusive("\n\n");
        let mut handlers: String = paragraphs.filter(|text| text.contains("SOURCE")).collect();
        for name in ["count", "keep_state", "keepState", "notify"] {
            handlers = handlers.replace(name, &format!("{name}_SUFFIX"));
        }
        for_source(&handlers.replace("SUFFIX", &suffix), source)
    }

    pub(super) fn handlers(self, source: &str) -> String {
        for_source(self.starter().handlers, source)
    }

    /// Lists what to do in the application, with a new secret.
    pub(super) fn steps(self, in_container: bool) -> anyhow::Result<String> {
        let Starter { install, steps, .. } = self.starter();
        let listening = if in_container {
            format!(
                " on 0.0.0.0, which the container can reach, and let it accept the host name {HOST}"
            )
        } else {
            ", at the url in the config file".to_owned()
        };
        let lines = format!(
            "export SEKALI_APP_SECRET={}     # for Sekali and for your application\n{install}     # SEKALI is your clone of Sekali\n{steps}\n# start your application{listening}\nsekali destinations test app     # is the url right, and the secret?",
            // The prefix marks the console's tokens.
            new_secret()?.trim_start_matches("sek_")
        );
        Ok(lines.lines().map(|line| format!("  {line}\n")).collect())
    }
}

/// Adds the effect that sends the events of the source at `index` to the handlers. Returns what the user has to know of it.
pub(super) fn add_effect(
    text: &mut String,
    index: usize,
    destination: &str,
) -> anyhow::Result<String> {
    let mut effect = format!(
        "\n# Every event goes to your handlers, which choose their types. `when = [\"…\"]` would send only some.\n\
         [[source.effect]]\nkind = \"message\"\nto = {}\n",
        quoted(destination)
    );
    let mut source = Config::parse(text, DEFAULT_FILE)
        .context(UNUSUAL)?
        .source
        .swap_remove(index);
    // Their variables may be unset.
    source.public_url = None;
    source.forward = None;
    let repeats = Repeats::of(&Source::without_secrets(source)?);
    if let Some(repeats) = &repeats {
        effect += &repeats.keys();
        *text = edit::accept(text, &repeats.accepted()).context(UNUSUAL)?;
    }
    *text = edit::add_effects(text, index, false, &effect).context(UNUSUAL)?;
    Ok(repeats.as_ref().map(Repeats::summary).unwrap_or_default())
}

fn for_source(handlers: &str, source: &str) -> String {
    let (each, latest) = match source {
        "stripe" => ("checkout.session.completed", "customer.subscription.*"),
        _ => ("*", "a-type-of-your-choice.*"),
    };
    handlers
        .replace("EACH", each)
        .replace("LATEST", latest)
        .replace("SOURCE", source)
}
