from django.test import SimpleTestCase
from sekali_app import Reject

from mirror.plan import Subscription, plan_of


def subscription(price: str, status: str, created: int = 1) -> Subscription:
    items = {"data": [{"price": {"id": price}}]}
    return {"id": f"sub_{created}", "status": status, "created": created, "items": items}


class Plan(SimpleTestCase):
    def test_the_best_subscription_in_force_decides(self) -> None:
        pro, basic = subscription("price_Pro", "active", 1), subscription("price_Basic", "trialing", 2)
        self.assertEqual(plan_of([pro, basic]), ("pro", pro))
        self.assertEqual(plan_of([subscription("price_Pro", "canceled"), basic]), ("basic", basic))
        self.assertEqual(plan_of([subscription("price_Basic", "unpaid")]), ("free", None))

    def test_an_unknown_price_is_rejected_while_it_is_in_force(self) -> None:
        self.assertRaises(Reject, plan_of, [subscription("price_Unknown", "active")])
        self.assertEqual(plan_of([subscription("price_Unknown", "canceled")]), ("free", None))
